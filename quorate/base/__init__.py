"""What nodes, clients and workers all use: values, errors, backups and calls of the system.

It imports no other part of Quorate.
"""
