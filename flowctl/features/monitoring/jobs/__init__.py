"""The jobs of monitoring in the leading scheduler."""
