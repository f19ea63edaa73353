"""Groups join the errors of one cause, and variants tell status codes and names apart."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from quorate.cluster.state_machine.records.error_groups import cause_of


@pytest.mark.parametrize(
    ("error", "variant"),
    [
        ("ApiError: the bank answered HTTP 503", "503"),
        ("ApiError: payment 4711: the bank answered 402.", "402"),
        ("HTTPError: 404 Client Error: Not Found for url: https://a.example/code=500", "404"),
        ("HTTPStatusError: Server error '503 Service Unavailable' for url 'https://a/1'", "503"),
        ("ClientResponseError: 429, message='Too Many Requests', url='https://a/1'", "429"),
        ("HTTPError: HTTP Error 502: Bad Gateway", "502"),
        ("BadStatus: HTTP/1.1 504", "504"),
        ("RateLimitError: Error code: 429 - {'error': {'message': 'slow down'}}", "429"),
        ("ClientError: An error occurred (403) when calling the HeadObject operation", "403"),
        ("RetryError: (host='a', port=443): ResponseError('too many 503 error responses')", "503"),
        ("SMTPRecipientsRefused: {'a@b.org': (550, b'5.1.1 User unknown')}", "550"),
        ("OSError: [Errno 28] No space left on device", "28"),
        ("CalledProcessError: Command 'x' returned non-zero exit status 2.", "2"),
        ("""IntegrityError: (1062, "Duplicate entry 'x' for key 'u.email'")""", "1062 u.email"),
        ('UniqueViolation: duplicate key value violates unique constraint "ref_key"', "ref_key"),
        ("KeyError: 'größe'", "größe"),
        ("AttributeError: 'NoneType' object has no attribute 'email'", "email"),
        ("ModuleNotFoundError: No module named 'yaml'", "yaml"),
        ("ReadTimeout: HTTPSConnectionPool(host='a', port=443): Read timed out.", "-"),
        ("LookupError: order 503 not found\nHTTP 404", "-"),
        ("ValueError: invalid literal for int() with base 10: 'abc'", "-"),
        (None, "-"),
    ],
)
def test_the_variant_is_a_status_code_or_a_name(error, variant):
    assert cause_of(error).variant == variant


@pytest.mark.parametrize(
    ("form", "group"),
    [
        ("cannot deliver to {}@example.org, sorry", "cannot deliver to …, sorry"),
        ("<{0}@{0}.org>: unknown", "<…>: unknown"),
        ("Not Found for url: https://example.org/users/{}?a=b", "Not Found for url: …"),
        ("no s3://files/{} today", "no … today"),
        ("exceeded with url: /users/{} (Caused by X)", "exceeded with url: … (Caused by X)"),
    ],
)
def test_addresses_and_urls_do_not_split_a_group(form, group):
    names = ("ann", "bob.smith+shop", "josé", "o'brien", "x7", "a" * 400)

    assert {cause_of(form.format(name)) for name in names} == {(group, "-", None)}


_PIECES = [*" '\"`@/:.-(<…éb7\n", "://", "url: ", "HTTP ", "503", "KeyError: ", "x" * 250]


@given(st.lists(st.sampled_from(_PIECES), max_size=12).map("".join))
def test_a_shown_group_selects_itself_and_consists_of_parts_of_its_error(error):
    group, variant, _ = cause_of(error)

    assert cause_of(group) == (group, "-", None)
    assert all(part in error for part in group.split("…"))
    assert variant == "-" or all(part in error for part in variant.split(" ", 1))
