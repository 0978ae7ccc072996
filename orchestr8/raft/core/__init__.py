"""One Raft replica: pysyncobj, and the guards that keep it from losing acknowledged writes."""
