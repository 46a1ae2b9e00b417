# `make docs`. The navigation is that of docs/README.md; see mkdocs_hooks.py.
site_name: flowctl
docs_dir: ../docs
site_dir: ../build/docs
strict: true
use_directory_urls: false
hooks: [mkdocs_hooks.py]
validation:
  anchors: warn
theme:
  name: material
  font: false
  features: [content.code.copy, navigation.footer, search.highlight]
plugins: [search]
markdown_extensions:
  - tables
  - pymdownx.highlight
  - pymdownx.superfences
  - toc:
      permalink: true
      toc_depth: 3
      slugify: !!python/object/apply:pymdownx.slugs.slugify {kwds: {case: lower}}
