"""The /orchestr8/v1/volumes operations: list, back up, restore and move the data of claims."""
