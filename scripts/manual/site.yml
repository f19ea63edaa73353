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
  - def_list
  - sane_lists
  - pymdownx.highlight
  - pymdownx.superfences:
      custom_fences: [{ name: mermaid, class: mermaid }]
  - toc:
      permalink: true
      slugify: { object: pymdownx.slugs.slugify, kwds: { case: lower } } # As on GitHub.

plugins:
  - search
  - mkdocstrings:
      handlers:
        python:
          paths: [../..]
          options:
            docstring_options: { ignore_init_summary: true }
            docstring_section_style: list # Tables do not fit a phone.
            heading_level: 3
            line_length: 80
            members: false
            separate_signature: true
            show_overloads: false
            show_root_full_path: false
            show_root_heading: true
            show_signature_annotations: true
            show_source: false
