"""Measures detectors alternately with River. Takes the release build of the test program. Both sides get scaled records."""

import subprocess
import sys
import time

from detectors import alarms, scores, shuttle
from river import anomaly, drift

records, _ = shuttle()
for _ in range(3):
    ours = subprocess.check_output([sys.argv[1], "speed_detectors", "--ignored", "--nocapture"], text=True)
    print(*(line for line in ours.splitlines() if "records/s" in line), sep="\n")
    for run, model, inputs in [(scores, anomaly.HalfSpaceTrees(), records), (alarms, drift.ADWIN(), [x[0] for x in records] * 10)]:
        began = time.perf_counter()
        run(model, inputs)
        print(f"  River's {type(model).__name__}: {len(inputs) / (time.perf_counter() - began):.0f} records/s", flush=True)
