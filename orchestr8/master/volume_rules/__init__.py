"""Pure rules about volumes that the scheduler, the API server and node sessions share with storage/."""
