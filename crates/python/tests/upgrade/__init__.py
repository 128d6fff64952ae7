"""The programs whose directories are in `fixtures`. `test_upgrade.py` continues them, and `scripts/fixtures-python` writes them.

`pipelines` and `values` are what a user has written. Fixtures depend on their names, functions and input, so add a new pipeline
instead of changing one. `process` runs a pipeline, and `archives` packs what it leaves. `replays` has the programs whose
results were corrected. `structs` is a further pipeline. `connectors` and `shuffles` run in real time, and each has one archive for
both endings.
"""
