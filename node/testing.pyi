# For type checkers, which cannot see that `former_names.py` keeps this released name working.
from quorate.testing import *
from quorate.testing import __all__ as __all__
