"""The build backend for `pip install`. It runs scripts/wheel, so that pip gets the same wheel as `make wheel`.

`--config-settings profile=dev` builds without optimization. `features=sql` adds SQL.
"""

import os
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

PACKAGE = Path(__file__).resolve().parents[1]


def build_wheel(
    wheel_directory: str, config_settings: dict[str, str] | None = None, metadata_directory: str | None = None
) -> str:
    path = os.pathsep.join([os.environ["PATH"], str(Path.home() / ".cargo/bin")])
    if not shutil.which("cargo", path=path):
        sys.exit(
            "Building Millpond needs Rust. Run `make wheel` in a clone, which installs what is missing, and install that wheel"
        )
    # pip hides the installed packages with PYTHONPATH, but scripts/prebuilt needs pip itself.
    environment = os.environ | {"PATH": path, "PYTHONPATH": "", "MATURIN": shutil.which("maturin") or ""}
    settings = {"profile": "release"} | (config_settings or {})
    options = [f"--{name}={settings[name]}" for name in ("profile", "features") if name in settings]
    with tempfile.TemporaryDirectory() as out:
        subprocess.run([PACKAGE.parents[1] / "scripts/wheel", *options, "--out", out], env=environment, check=True)
        (wheel,) = Path(out).glob("*.whl")
        shutil.copy(wheel, wheel_directory)
    return wheel.name
