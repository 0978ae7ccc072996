"""An evaluator for the Common Expression Language (CEL), used by custom kinds and admission policies. Pure.

The public interface is in engine.py.

Within the package, evaluation errors are raised as ValueError, which engine.py converts to EvaluationFailed.
"""
