"""The protocol model finds a violation for each rule that is left out. `make model` runs all of its cases."""

import subprocess
import sys
from pathlib import Path

import pytest

ROOT = Path(__file__).resolve().parents[3]
QUICK = (
    "cancel-on-release",
    "1-state-and-retry-fence",
    "2-refused",
    "3-disown",
    "4-adoption",
    "5-claim-lost",
    "7-reconciler",
    "8-drops",
    "8-verdict",
    "9-returned",
    "10-one-number",
    "12-fence",
    "12-repeat",
    "12-other-way",
    "13-repeats",
    "13-skips",
    "portion-redrive",
    "no-recovery",
    "needs-old-snapshot",
    "needs-adds-afterwards",
    "backfill-no-lock",
)


@pytest.mark.tier("rest")
def test_the_model_finds_a_violation_when_a_rule_is_left_out():
    """Most cases in tests/model/cases.py set `reconciler="off"`, because the reconciler would find the lost runs."""
    ran = subprocess.run(
        [sys.executable, "-B", str(ROOT / "tests/model/cases.py"), *QUICK], check=False, capture_output=True, text=True
    )
    assert ran.returncode == 0, ran.stdout
