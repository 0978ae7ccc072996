"""Programs that check the repository or generate parts of it."""
