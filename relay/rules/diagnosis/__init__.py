"""Turns the state of jobs, destinations and replicas into explanations and advice for operators."""
