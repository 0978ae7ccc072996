"""Creating, binding, growing and reclaiming the volumes of claims."""
