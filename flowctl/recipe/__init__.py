"""Parse, validate, compare and write recipes.

    text --parse--> document --read by schema--> plain values --build--> specs --check--> specs
    specs --dump--> text            specs, specs --diff--> changes --revert--> specs

A recipe describes one network. `parse` reports all problems at once, with line, column and path;
`dump` writes the shortest recipe with the same values. The package reads no files and no clock;
only `parse` and `dump` use the YAML library.

- `syntax/`: `schema` is the grammar, built from `kinds`, `scalars` and the fields of the model
  (`struct_keys`); `document` is the tree of a text
- `load/`: `read` converts a tree to values by the grammar, and `build` these to structs of the
  model such as `NetworkSpec`; `check` has the checks that involve several keys; `validate` applies
  all of this to a network that was not read from text
- `changes/`: the differences between two networks
- `editing/`: edits that are not applied yet
- `dependencies/`: the packages that a project needs
- `pyfi/`: conversion of the files of PYFI, the predecessor of flowctl
- `library/`: ready-made processors
"""
