"""When is an entry committed? See section 5.4.2 and Figure 8 of https://raft.github.io/raft.pdf.

The function is wrong. Repair it, and run: quorate chaos grade commit
"""

from quorate.chaos.exercises.arguments import Entry, Leader


def is_committed(leader: Leader, entry: Entry) -> bool:
    """Whether the leader commits this entry of its log, and with it all earlier ones.

    leader.term     its current term
    leader.stored   for each node, the leader included, the index up to which that node is known to
                    have the leader's log, such as {"node1": 9, "node2": 7, "node3": 0}
    entry.index     its position in the log
    entry.term      the term in which it was first appended
    """
    copies = sum(index >= entry.index for index in leader.stored.values())
    return copies > len(leader.stored) / 2
