from tests.support.whatif.fixtures import live

__all__ = ["live"]
