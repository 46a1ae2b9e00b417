"""Tasks in code: `App` and `Task`, their signatures, hooks, compositions and sending."""
