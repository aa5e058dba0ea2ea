"""Makes dist/pvefleet.pyz of this checkout. One commit and one requirements.lock give the same bytes."""

import os
import subprocess
import sys
import tempfile
import zipfile
from pathlib import Path

ROOT = Path(__file__).resolve().parents[1]
sys.path.insert(0, str(ROOT))

from pvefleet.agent.single_file import EARLIEST, build  # noqa: E402


def main(target: Path) -> None:
    """Write the file, at once as a whole."""
    target.parent.mkdir(exist_ok=True)
    half = target.with_name(f".{target.name}.{os.getpid()}")
    half.write_bytes(build(wheel(), commit_time()))
    half.chmod(0o755)
    half.replace(target)


def wheel() -> dict[str, bytes]:
    """Return what is in the wheel."""
    with tempfile.TemporaryDirectory() as folder:
        argv = [sys.executable, "-m", "hatchling", "build", "-t", "wheel", "-d", folder]
        subprocess.run(argv, cwd=ROOT, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL, check=True)
        (made,) = Path(folder).glob("*.whl")
        with zipfile.ZipFile(made) as archive:
            return {name: archive.read(name) for name in archive.namelist()}


def commit_time() -> int:
    """Return when the commit was made; as early as can be for a tree without git."""
    argv = ["git", "-c", f"safe.directory={ROOT}", "log", "-1", "--format=%ct"]
    said = subprocess.run(argv, cwd=ROOT, capture_output=True, text=True, check=False).stdout
    return int(said or EARLIEST)


if __name__ == "__main__":
    main(Path(sys.argv[1]) if len(sys.argv) > 1 else ROOT / "dist/pvefleet.pyz")
