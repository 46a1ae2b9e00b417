"""Tasks in code: `App` and `Task`, their signatures and hooks, their compositions, and how they are sent."""
