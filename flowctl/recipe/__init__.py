"""Parse, validate, compare and write recipes.

    text --parse--> document --read by schema--> plain values --build--> specs --check--> specs
    specs --dump--> text            specs, specs --diff--> changes --revert--> specs

A recipe describes one network. `parse` reports all problems at once, with line, column and path;
`dump` writes the shortest recipe with the same values. The package reads no files and no clock;
only `parse` and `dump` use the YAML library.

- `schema` is the grammar, built from `kinds`, `scalars` and the fields of the model
  (`struct_keys`); `describe` returns it as JSON Schema
- `document` is the tree of a text; `read` converts it to values by the grammar, `build` to specs
- `validate` applies all of this to a network that was not read from text
- `check`, with `wiring`, `schedules` and `tasks`, contains the checks that involve several keys
- `functions` finds the functions and parameters of a module in its source code, `safe_arguments`
  refuses text that git and pip would read as options, `units` converts durations, sizes and rates
- `requirements` checks the lines for pip, for builds as well; `imports` finds the packages that
  code needs
"""
