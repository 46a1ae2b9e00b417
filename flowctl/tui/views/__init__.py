"""The views of the engine; `all_views.py` lists them with those of the features."""
