"""Fitted models with everyday but awkward options, served by Covey and compared with the originals.

The cases and the comparison use only the public client, and share no code with Covey's own verification.
"""
