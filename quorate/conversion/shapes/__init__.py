"""The structure of an annotated type, as a tree that can be followed together with a value.

Pydantic does not always read what it writes: a field may have two aliases, and several types of a
union may fit the same data. Shapes close these gaps, and find the values that would still change.
They convert nothing that pydantic converts correctly.
"""
