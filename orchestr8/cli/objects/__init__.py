"""The commands that work on objects of any kind, as those of kubectl do, and what other subjects use of them."""
