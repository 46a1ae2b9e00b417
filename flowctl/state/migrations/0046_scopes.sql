-- The position of a step in its canvas; empty for other calls, and for steps that earlier releases ran.
ALTER TABLE call ADD COLUMN canvas ${text} NOT NULL DEFAULT '';

-- The position of a canvas in the canvas around it, and the parts in which no further step starts.
ALTER TABLE canvas ADD COLUMN outer_step ${text} NOT NULL DEFAULT '';
ALTER TABLE canvas ADD COLUMN closed ${text} NOT NULL DEFAULT '{}';
CREATE INDEX canvas_outer_step ON canvas (outer_step);

-- The deadline of a part of a composition.
ALTER TABLE canvas_node ADD COLUMN due_at BIGINT;
CREATE INDEX canvas_node_due ON canvas_node (due_at) WHERE due_at IS NOT NULL;
