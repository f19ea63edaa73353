"""The rules about steps that each task's life may meet. They and `tasks/` import each other.

The rest of `workflows/` stands above them, because it also submits and deletes tasks.
"""
