"""What keys and the command line do, whichever view is shown."""
