"""The command line: a file or package for each group of commands, their output, and what they share."""
