"""What views are made of: base classes, actions, keys, bars and background reads."""
