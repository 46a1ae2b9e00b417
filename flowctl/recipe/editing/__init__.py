"""Edits of a recipe that is not applied yet: drafts, forms and rewriting of its text."""
