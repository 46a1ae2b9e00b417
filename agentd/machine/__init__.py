"""The state machine of the agent: from inputs to actions, without input or output."""
