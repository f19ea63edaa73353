"""Whom does a node vote for? See sections 5.2 and 5.4.1 of https://raft.github.io/raft.pdf.

The function is wrong. Repair it, and run: quorate chaos grade vote
"""

from quorate.chaos.exercises.arguments import Candidate, Voter


def grants_vote(voter: Voter, candidate: Candidate) -> bool:
    """Whether the voter votes for the candidate. Both are in the term of the election.

    voter.voted_for        the name of the node that has its vote in this term, or None
    voter.last_index       the index of the last entry in its log
    voter.last_term        the term of that entry
    candidate.name         such as "node2"
    candidate.last_index   the index of the last entry in its log
    candidate.last_term    the term of that entry
    """
    return voter.voted_for in (None, candidate.name)
