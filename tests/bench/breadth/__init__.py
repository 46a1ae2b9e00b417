"""The CPU time of each feature, beside a yardstick that is measured in the same minute.

A case yields `Row`s. The files have the cases of one interface each, and `project/` is what they call.
"""
