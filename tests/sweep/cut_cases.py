"""The cases of `.ci/cuts`, and the partitions for which each of them leaves a core.

A case names brokers by letters, since the cluster chooses its controller itself. C is the controller. A and B are the other
voters, and D and E the remaining brokers. The cut AC means that A cannot call C: the connections that A opens to C carry no
packets, and those that C opens to A work.
"""

import random
from collections.abc import Collection, Iterator
from dataclasses import dataclass
from enum import Enum
from itertools import combinations, permutations

LETTERS = "CABDE"
# The seeds of the random sets that belong to `all`. Any other one runs if it is named.
SEEDS = range(20)
MIN_INSYNC_REPLICAS = 2

# The broker that opens the connection, and the one that it calls.
Link = tuple[int, int]


class Fault(Enum):
    CUTS = "cuts"
    LOSS = "loss"
    LARGE_PACKETS = "large-packets"
    HUNG_DISK = "hung-disk"
    CRAWLING_DISK = "crawling-disk"
    STARVED = "starved"
    SLOW_DISKS = "slow-disks"
    PAUSES = "pauses"
    SATURATED = "saturated"


OF_ONE_BROKER = (Fault.LOSS, Fault.LARGE_PACKETS, Fault.HUNG_DISK, Fault.CRAWLING_DISK, Fault.STARVED)
OF_ONE_DISK = (Fault.HUNG_DISK, Fault.CRAWLING_DISK)
# These must move no leader.
CONTROLS = (Fault.SLOW_DISKS, Fault.PAUSES, Fault.SATURATED)


@dataclass(frozen=True)
class Case:
    name: str
    fault: Fault
    brokers: int = 3
    cuts: tuple[str, ...] = ()
    victim: str = ""


def links_among(brokers: int) -> list[str]:
    return sorted(caller + called for caller, called in permutations(LETTERS[:brokers], 2))


def among_three() -> Iterator[Case]:
    """Yields every set of cuts, but only one of two that differ by an exchange of A and B."""
    links, exchange = links_among(3), str.maketrans("AB", "BA")
    for count in range(1, len(links) + 1):
        for cuts in combinations(links, count):
            if list(cuts) <= sorted(cut.translate(exchange) for cut in cuts):
                yield Case(f"three/{'+'.join(cuts)}", Fault.CUTS, cuts=cuts)


def among_five(seed: int) -> Case:
    # Of all methods, only `random` gives the same numbers in every version of Python.
    draw = random.Random(seed).random
    count = 2 + int(draw() * 6)
    shuffled = sorted(links_among(5), key=lambda _: draw())
    return Case(f"five/{seed}", Fault.CUTS, 5, tuple(sorted(shuffled[:count])))


def all_cases() -> list[Case]:
    victims = {"controller": "C", "other": "A"}
    return [
        *among_three(),
        *map(among_five, SEEDS),
        *(Case(f"{fault.value}/{role}", fault, victim=letter) for fault in OF_ONE_BROKER for role, letter in victims.items()),
        *(Case(f"control/{fault.value}", fault) for fault in CONTROLS),
    ]


def repeatable_cases() -> list[Case]:
    """How long a lossy link stalls is random, and a starved broker's share of the CPU depends on the machine."""
    return [case for case in all_cases() if not case.name.startswith(("loss/", "starved/"))]


def has_core(replicas: Collection[int], voters: Collection[int], spoiled: Collection[Link]) -> bool:
    """Whether a partition has to take writes, whichever voter with a majority is the controller."""

    def are_linked(*brokers: int) -> bool:
        return not any(link in spoiled for link in permutations(brokers, 2))

    majority = len(voters) // 2 + 1
    if not any(are_linked(*some) for some in combinations(voters, majority)):
        return False
    controllers = [one for one in voters if sum(are_linked(one, other) for other in voters) >= majority]
    return all(any(are_linked(one, *core) for core in combinations(replicas, MIN_INSYNC_REPLICAS)) for one in controllers)
