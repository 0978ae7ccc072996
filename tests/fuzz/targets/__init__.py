"""One module for each parser. Each defines ``TARGET``, and none imports Atheris."""
