# Zensical's settings. Paths begin in build/manual, and navigation.py adds `nav`.
site_name: Quorate
docs_dir: pages
extra_css: [site.css]

theme:
  font: false # The reader's own fonts need no request to another host.
  features:
    - content.code.copy
    - navigation.footer
    - navigation.indexes
    - navigation.sections
    - navigation.tabs
    - search.highlight
    - toc.follow
  palette:
    - { media: "(prefers-color-scheme: light)", scheme: default }
    - { media: "(prefers-color-scheme: dark)", scheme: slate }

markdown_extensions:
  - sane_lists
  - pymdownx.highlight
  - pymdownx.superfences:
      custom_fences: [{ name: mermaid, class: mermaid }]
  - toc:
      permalink: true
      slugify: { object: pymdownx.slugs.slugify, kwds: { case: lower } } # As on GitHub.

plugins:
  - search
