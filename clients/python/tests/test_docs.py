import re
import subprocess
import sys
from pathlib import Path

from conftest import PATIENCE

PAGE = Path(__file__).parents[3] / "docs" / "develop" / "python.md"


def test_examples(server):
    programs = re.findall(r"(?ms)^```python\n(.*?)^```", PAGE.read_text())
    assert len(programs) == 5
    for program in programs:
        command = [sys.executable, "-c", program.replace("127.0.0.1:2379", server.address)]
        assert re.search(rb"fencing token \d+", subprocess.check_output(command, timeout=PATIENCE))
