"""Take restore points: snapshots of all data of an application, with a note of what it ran."""
