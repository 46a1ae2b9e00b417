"""What all other packages use: settings, the clock, formats of text, and the operating system."""
