"""Return an application, with its objects and data, to an earlier time. See docs/development/design/history.md."""
