"""The programs whose directories are in `fixtures`. `test_upgrade.py` continues them, and `scripts/fixtures` writes them.

`pipelines`, `structs` and `values` are what a user has written. Fixtures depend on their names, functions and input, so add a new
pipeline instead of changing one. `process` runs a pipeline, and `archives` packs what it leaves. `api` has the calls that the last
release lacks. `replays` has the programs whose results were corrected. `connectors`, `service`, `shuffles` and `upserts` run in real
time.
"""
