"""Election of the leading scheduler."""
