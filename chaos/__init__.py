"""Fault-injection tests: experiments, simulation and checkers of Quorate's promises.

A promise is a guarantee that Quorate gives its users, for example that no acknowledged task is
lost. Each checker tests one promise against the record of a run.
"""

from quorate.base import compiled

# To plant a bug, this package replaces functions of the product at run time. Compiled modules
# cannot be patched, so use the Python sources instead.
compiled.forgo()
