"""When does a follower accept entries? See sections 5.1 and 5.3 of https://raft.github.io/raft.pdf.

The function is wrong. Repair it, and run: quorate chaos grade append
"""

from quorate.chaos.exercises.arguments import Follower, Request


def accepts_entries(follower: Follower, request: Request) -> bool:
    """Whether the follower stores the entries of a request, in place of any that conflict.

    follower.term             its current term, before it has seen this request
    follower.last_index       the index of the last entry in its log
    follower.term_at(index)   the term of its entry at this index, or None if it has none
    request.term              the term in which the sender leads
    request.previous_index    the index of the sender's entry just before the new ones
    request.previous_term     the term of that entry
    """
    return request.previous_index <= follower.last_index
