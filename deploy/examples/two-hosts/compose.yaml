name: shop
services:
  web:
    image: nginx
    ports: ["8080:80"]
    dns: 10.60.0.1
  db:
    image: redis
    dns: 10.60.0.1
    labels: { overlay.allow-from: web 6379 }
networks:
  default:
    driver: overlay-ebpf
    driver_opts: { network: shop, dns: "true", publish: "true" }
    ipam: { driver: overlay-ebpf, config: [{ subnet: 10.60.0.0/24 }] }
