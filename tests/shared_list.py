"""A list in which the steps of a test note their effects."""


class SharedList(list):
    """A step gets a copy of a plain list, but not of a subclass."""
