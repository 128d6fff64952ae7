"""What a run leaves in the target directory: the times of its jobs, and the names of those that have not passed."""

import os
import time
from pathlib import Path
from threading import Lock

from jobs import Outcome

# .ci/run writes its steps with the same columns.
HEADING = "start\twall\tcpu\tidle\tlane\tname\tresult\n"


class Records:
    def __init__(self, target: Path) -> None:
        self.times = Path(os.environ.get("MILLPOND_TIMES") or target / "times" / time.strftime("%Y%m%d-%H%M%S.tsv"))
        self.open_jobs = target / "failed-jobs"
        self.lock = Lock()
        self.lanes: dict[str, list[Outcome]] = {}
        for file in (self.times, self.open_jobs):
            file.parent.mkdir(parents=True, exist_ok=True)

    def failed(self) -> set[str]:
        """Returns the jobs that have failed, or that an interrupted run has not reached."""
        return set(self.open_jobs.read_text().split()) if self.open_jobs.exists() else set()

    def mark(self, name: str, has_passed: bool) -> None:
        with self.lock:
            names = self.failed() - {name} if has_passed else self.failed() | {name}
            self.open_jobs.write_text("\n".join(sorted(names)))

    def add(self, lane: str, outcome: Outcome) -> None:
        numbers = (outcome.start, outcome.seconds, outcome.cpu_seconds, outcome.idle_seconds)
        cells = [*(f"{number:.1f}" for number in numbers), lane, outcome.job.name, "FAILED" if outcome.problem else "passed"]
        with self.lock, self.times.open("a") as file:
            file.write(("" if file.tell() else HEADING) + "\t".join(cells) + "\n")
            self.lanes.setdefault(lane, []).append(outcome)

    def summary(self) -> str:
        lines = [f"\nThe times of all jobs are in {self.times}"]
        for lane, outcomes in self.lanes.items():
            wall, cpu = sum(each.seconds for each in outcomes), sum(each.cpu_seconds for each in outcomes)
            longest = sorted(outcomes, key=lambda each: -each.seconds)[:3]
            names = ", ".join(f"{each.job.name} {each.seconds:.0f} s" for each in longest)
            lines.append(f"{wall:5.0f} s {cpu:5.0f} CPU s  {lane}: {names}")
        return "\n".join(lines)
