"""Answer "what if?" by letting the API, the controllers and the scheduler work on a copy of the state.

route.py takes the question, questions.py does to the copy what was asked, trial.py lets the copy come to rest, and
outcome.py says what has become different.
"""
