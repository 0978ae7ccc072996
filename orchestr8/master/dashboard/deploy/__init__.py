"""Plan the changes for the Deploy page. Start reading at route.py."""
