"""Custom resources: the definitions of user-defined kinds, and the processing of their objects. Pure.

| file | contents |
|---|---|
| definition.py | the models of CustomResourceDefinition and its schemas |
| definition_validation.py, structural.py | validation of a definition and of its schemas |
| object.py | the model of a custom object, and its kind name in the store |
| kind.py | one version of a definition as an ordinary Kind, with its columns and /scale |
| pruning.py | removal of unknown fields, and defaulting |
| rules.py, values.py | validation of an object against x-kubernetes-validations and against the schema |
| shape.py | the schema as a tree of shapes, for server-side apply |
"""
