"""The records that tasks and workers consist of or refer to, and their indexes.

A record keeps itself consistent. It does not know the whole state, and handles no command.
"""
