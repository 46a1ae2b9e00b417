"""What failed calls have in common against successful ones (pure).

`candidates` lists the conditions that calls may meet, `search` finds those that chance does not
explain, `sentences` words them, and `explaining` combines the three.
"""
