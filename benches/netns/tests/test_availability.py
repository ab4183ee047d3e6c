"""The shares and the recovery time of partial_failures.py, for writes whose outcome is known."""

import importlib
import sys
import unittest
from pathlib import Path

sys.path.insert(0, str(Path(__file__).parents[1]))
availability = importlib.import_module("availability")
Write, Round = availability.Write, availability.Round


def measure(write_at):
    """A fault from second 100 to 120, with ten writes a second before, during and after it."""
    return availability.measure([write_at(tenth / 10) for tenth in range(950, 1250)], 100, 120, 0)


def failing(is_failed):
    return measure(lambda due: Write(due, due + 0.01, "failed" if is_failed(due) else None))


class AvailabilityTest(unittest.TestCase):
    def test_failures_outside_the_fault_do_not_count(self):
        self.assertEqual(failing(lambda due: not 100 <= due < 120), Round(100, 100, 0.1, 0, 0))

    def test_a_stall_lasts_until_the_first_response(self):
        self.assertEqual(measure(lambda due: Write(due, max(due, 103))), Round(90, 100, 3, 3, 0))

    def test_a_late_success_is_a_failure(self):
        self.assertEqual(measure(lambda due: Write(due, due + 1.1)), Round(0, 0, 1.1, None, 0))

    def test_a_gap_without_an_end_counts(self):
        self.assertEqual(failing(lambda due: due > 105), Round(25.5, 0, 14.99, None, 0))

    def test_successes_between_failures_are_no_recovery(self):
        self.assertEqual(failing(lambda due: due % 2 == 0), Round(95, 95, 0.2, None, 0))

    def test_a_relapse_moves_the_recovery(self):
        self.assertEqual(failing(lambda due: due < 102 or 111 <= due < 112), Round(85, 90, 2.01, 12.01, 0))

    def test_rounds_without_recovery_count_in_the_median(self):
        for times, expected in (([1, 3, None], 3), ([1, None, None], None), ([1, None], None)):
            self.assertEqual(availability.medians([Round(0, 0, 0, time, 0) for time in times])["recovery_s"], expected)

    def test_an_unfinished_line_is_left_out(self):
        self.assertEqual(availability.parse('{"due":1,"ended":2,"error":"no"}\n{"due":3,"en'), [Write(1, 2, "no")])
