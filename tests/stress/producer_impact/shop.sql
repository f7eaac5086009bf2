-- The application's tables, and the endpoints of ten tenants. The caller must set `shop.url` and `shop.products`.
CREATE TABLE orders (id integer PRIMARY KEY, version integer NOT NULL DEFAULT 0);
CREATE TABLE product (id integer PRIMARY KEY, stock integer NOT NULL DEFAULT 0, note text);
CREATE TABLE enqueued_event (key text PRIMARY KEY);
INSERT INTO orders (id) SELECT generate_series(0, 999);
INSERT INTO product (id, note)
SELECT n, repeat('x', 200) FROM generate_series(0, current_setting('shop.products')::integer - 1) n;
ALTER TABLE orders OWNER TO shop;
ALTER TABLE product OWNER TO shop;
ALTER TABLE enqueued_event OWNER TO shop;
GRANT outbox_producer, outbox_endpoints TO shop;
SELECT outbox.capture('product');
SELECT outbox.add_endpoint('tenant-' || n, current_setting('shop.url')) FROM generate_series(0, 9) n;
ANALYZE orders, product;
