"""Terminal output: tables, output formats, progress and hints."""
