"""The seed of all random choices in tests. It is fixed, so that a commit passes or fails for good.

`make search` sets QUORATE_TEST_SEED to try other choices, and so does whoever repeats its finding.
"""

import os

IS_FIXED = "QUORATE_TEST_SEED" not in os.environ
SEED = int(os.environ.get("QUORATE_TEST_SEED", "1"))
