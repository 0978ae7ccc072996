"""Single sign-on for the command line. master/dashboard/single_sign_on.py is the other end."""
