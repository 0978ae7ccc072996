"""Build what is released (`make dist`): the one file, a .deb, a wheel, checksums, signature and list of contents."""
