name: shop
services:
  web:
    image: nginx
    ports: ["8080:80"]
    depends_on: [db]
  db:
    image: redis
    labels: { overlay.allow-from: web 6379 }
networks:
  default: { driver: overlay-ebpf, ipam: { driver: overlay-ebpf } }
