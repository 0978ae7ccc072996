"""Terminal output: tables, output formats, progress, hints and errors."""
