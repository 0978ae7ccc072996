"""Stop idle applications with their databases, and start them again on demand. See design/sleep.md.

    Awake -> Stopping -> Asleep -> WakeQueued -> Waking -> Awake

keeper.py decides when to stop and when to wake, because that depends on what the nodes report. controller.py makes the
transitions that follow from the stored state.
"""
