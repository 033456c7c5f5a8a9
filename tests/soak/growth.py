"""Decides whether a resource keeps growing, from one sample for each round."""

from collections.abc import Sequence
from dataclasses import dataclass
from itertools import pairwise

# The warm-up is a third of the rounds, and each of the three windows after it needs five samples.
ROUNDS_MIN = 22


@dataclass(frozen=True)
class Resource:
    name: str
    # The rise between the first and the last window that still passes.
    allowance: int
    survives_restart: bool = False


MEMORY = Resource("KiB of memory", 4096)
DESCRIPTORS = Resource("descriptors", 16)
THREADS = Resource("threads", 8)
FILES = Resource("files", 32, survives_restart=True)
SERIES = Resource("metric series", 50)
RESOURCES = (MEMORY, DESCRIPTORS, THREADS, FILES, SERIES)


@dataclass(frozen=True)
class Sample:
    # How often the broker has started.
    starts: int
    values: dict[Resource, int]


@dataclass(frozen=True)
class Trend:
    resource: Resource
    # The lowest value in each window. A leak lifts it, but neither a peak nor a sawtooth that fits into a window does.
    floors: tuple[int, ...]

    @property
    def keeps_growing(self) -> bool:
        first, middle, last = self.floors
        allowance = self.resource.allowance
        # A cache that fills late has stopped rising by the middle window.
        return last - first > allowance and last - middle > allowance / 4


def trends(samples: Sequence[Sample]) -> list[Trend]:
    """The trends of those resources of one broker that its samples can show.

    A restart would hide a leak, so a broker that has restarted after the warm-up is judged only by what survives that.
    """
    if len(samples) < ROUNDS_MIN:
        return []
    judged = samples[len(samples) // 3 :]
    windows = [judged[start:end] for start, end in pairwise(len(judged) * part // 3 for part in range(4))]
    stayed_up = judged[0].starts == judged[-1].starts
    return [
        Trend(resource, tuple(min(sample.values[resource] for sample in window) for window in windows))
        for resource in RESOURCES
        if stayed_up or resource.survives_restart
    ]
