from quorate.testing import *
from quorate.testing import __all__ as __all__
