"""Building blocks that all kinds share: kind descriptions, selectors, quantities, tables and deletion."""
