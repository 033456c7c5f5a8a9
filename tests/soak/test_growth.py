"""The verdict of the soak test, on samples that are made up."""

import unittest
from collections.abc import Callable

from growth import (
    DESCRIPTORS,
    FILES,
    MEMORY,
    RESOURCES,
    ROUNDS_MIN,
    Resource,
    Sample,
    trends,
)

ROUNDS = 90
MIB = 1024


def samples(resource: Resource, value: Callable[[int], int], starts: Callable[[int], int] = lambda _: 1) -> list[Sample]:
    return [Sample(starts(at), dict.fromkeys(RESOURCES, 100) | {resource: value(at)}) for at in range(ROUNDS)]


def growing(history: list[Sample]) -> list[Resource]:
    return [trend.resource for trend in trends(history) if trend.keeps_growing]


class Growth(unittest.TestCase):
    def assert_passes(self, memory: Callable[[int], int]) -> None:
        history = samples(MEMORY, memory)
        self.assertEqual(len(trends(history)), len(RESOURCES))
        self.assertEqual(growing(history), [])

    def test_a_steady_leak_of_each_resource_is_found(self) -> None:
        for resource in RESOURCES:
            values = [at * resource.allowance // 30 for at in range(ROUNDS)]
            self.assertEqual(growing(samples(resource, values.__getitem__)), [resource])

    def test_a_leak_of_one_descriptor_in_every_other_round_is_found(self) -> None:
        self.assertEqual(growing(samples(DESCRIPTORS, lambda at: at // 2)), [DESCRIPTORS])

    def test_a_leak_under_a_much_larger_sawtooth_is_found(self) -> None:
        self.assertEqual(growing(samples(MEMORY, lambda at: at % 17 * 10 * MIB + at * 200)), [MEMORY])

    def test_a_leak_that_begins_late_is_found(self) -> None:
        self.assertEqual(growing(samples(MEMORY, lambda at: max(0, at - 60) * MIB)), [MEMORY])

    def test_growth_during_the_warm_up_passes(self) -> None:
        self.assert_passes(lambda at: min(at, 30) * 10 * MIB)

    def test_growth_that_has_ended_by_the_middle_window_passes(self) -> None:
        self.assert_passes(lambda at: min(at, 50) * MIB)

    def test_a_sawtooth_that_fits_into_a_window_passes_in_every_phase(self) -> None:
        for period in range(2, 21):
            for phase in range(period):
                self.assert_passes([(at + phase) % period * 10 * MIB for at in range(ROUNDS)].__getitem__)

    def test_a_peak_at_the_end_passes(self) -> None:
        self.assert_passes(lambda at: 100 * MIB if at >= 85 else 0)

    def test_a_drift_within_the_allowance_passes(self) -> None:
        self.assert_passes(lambda at: at * 100)

    def test_a_broker_that_keeps_restarting_is_judged_only_by_its_files(self) -> None:
        history = samples(FILES, lambda at: at, starts=lambda at: at // 10)
        self.assertEqual([trend.resource for trend in trends(history)], [FILES])
        self.assertEqual(growing(history), [FILES])

    def test_restarts_during_the_warm_up_hide_no_leak(self) -> None:
        self.assertEqual(growing(samples(MEMORY, lambda at: at * MIB, starts=lambda at: min(at, 15))), [MEMORY])

    def test_too_few_rounds_give_no_verdict(self) -> None:
        history = samples(MEMORY, lambda at: at * 10 * MIB)
        self.assertEqual(trends(history[: ROUNDS_MIN - 1]), [])
        self.assertEqual(growing(history[:ROUNDS_MIN]), [MEMORY])
