"""The Django project. It runs only in its image, which adds the version's description, migrations and stylesheet."""

import json
from pathlib import Path

VERSION = json.loads(Path("/app/version.json").read_text())
