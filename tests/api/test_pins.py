"""An exact version requirement keeps the programs that use Quorate from updating that dependency."""

import json
import re
import subprocess
import unittest


class Pins(unittest.TestCase):
    def test_only_our_crates_openraft_and_pre_releases_have_exact_versions(self):
        metadata = json.loads(subprocess.check_output(["cargo", "metadata", "--format-version=1", "--no-deps"]))
        pinned = {
            dependency["name"]
            for package in metadata["packages"]
            for dependency in package["dependencies"]
            if "path" not in dependency and re.fullmatch(r"=[\d.]+", dependency["req"])
        }
        # Our workarounds depend on the internals of these.
        self.assertEqual(pinned, {"openraft", "openraft-macros", "openraft-rt", "openraft-rt-tokio"})
