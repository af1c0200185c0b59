"""The state machine for events: streams, recorded events, followed tables and the prediction log.

Payments go to a stream that feeds a view of cards and a view of shops. A deployment scores and logs them
while their definitions change, and training sets are built from the stream and from the log.
"""
