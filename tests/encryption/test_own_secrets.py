"""A worker masks its own token and keys, also in parts and after a renewal."""

import pytest

from quorate.client.credentials import Credentials
from quorate.conversion.scrubbing import scrubbed
from quorate.worker.kept_values import kept
from tests.encryption.judge import KEY

pytestmark = pytest.mark.slow

TOKEN = "Tk5Marker3Jd7Qs9Lm2Vc8Xb4Rf6"  # noqa: S105


def test_the_token_and_the_keys_are_masked_in_texts_and_values():
    Credentials.given(TOKEN).mask_as_own()

    assert scrubbed(f"{TOKEN} {KEY} cut off: {TOKEN[-13:]}") == "*** one:*** cut off: ***"
    assert kept({1: [f"is {TOKEN}", KEY.encode()]}) == {
        "1": ["is " + "*" * len(TOKEN), b"one:" + b"*" * 64]
    }


@pytest.mark.parametrize("renewals", [1, 20])
def test_a_renewed_token_is_masked_and_the_keys_still_are(tmp_path, renewals):
    file = tmp_path / "token"
    file.write_text(TOKEN)
    credentials = Credentials.given(token_file=file)
    credentials.mask_as_own()

    for number in range(renewals):
        file.write_text(newest := f"renewed-{number}-" * 3)
        credentials.current_token()

    assert scrubbed(f"{newest} {KEY}") == "*** one:***"


def test_a_token_that_no_node_accepts_changes_no_value():
    Credentials.given("secret").mask_as_own()

    assert kept("a secret") == scrubbed("a secret") == "a secret"
