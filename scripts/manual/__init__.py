"""Builds the manual as a site with search: `make docs`."""
