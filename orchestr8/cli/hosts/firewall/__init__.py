"""Opening of our ports in ufw or firewalld, as named services that can be removed without touching other rules."""
