"""The commands that apply, edit and delete objects."""
