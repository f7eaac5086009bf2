"""The command-line interface: one module or package per command group, plus shared options and output formatting."""
