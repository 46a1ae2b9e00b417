"""Tables, lines, charts and filters, independent of the kind of object."""
